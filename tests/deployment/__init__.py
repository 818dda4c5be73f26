"""The chart, the containers and the packages of deploy/, and the installation from git."""
