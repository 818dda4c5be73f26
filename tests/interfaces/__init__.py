"""The parts of scripts/interfaces. An interface is one line of text."""
