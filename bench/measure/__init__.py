"""The measurements of docs/performance.md. `bench/all` installs their tools and runs them."""
