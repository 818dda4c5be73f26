"""What a small record waits for: device operations, bytes in the device, and turns of a core."""
