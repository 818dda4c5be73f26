"""The checks of `security`, by subject."""
