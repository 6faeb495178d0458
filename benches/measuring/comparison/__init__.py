"""Databases on a volume beside other storage, in interleaved slices of time."""
