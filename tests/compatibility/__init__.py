"""The data and the nodes of earlier releases."""
