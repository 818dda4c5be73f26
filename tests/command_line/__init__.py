"""What docs/cli.md says of the client commands, the way people and scripts use them.

With HIGHWATER_CAPTURE=1 the screens of the terminal are printed.
"""
