"""The checks of the web console."""
