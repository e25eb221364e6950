"""How typed maps turn their keys and values into bytes, and back."""
