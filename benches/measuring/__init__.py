"""The parts of benches/measure.py."""
