"""What requests and responses mean, without any sockets."""
