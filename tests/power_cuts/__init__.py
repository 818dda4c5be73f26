"""The rig for power cuts: a drive whose every write is known, and its users."""
