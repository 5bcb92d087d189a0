"""The private parts of the public classes, most of which both APIs share."""
