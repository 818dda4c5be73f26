"""One node: invalid input, overload, its surroundings, kills."""
