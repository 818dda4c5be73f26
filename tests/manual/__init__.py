"""The commands and links of the README and the manual."""
