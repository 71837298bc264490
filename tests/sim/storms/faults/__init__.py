"""The faults that test Kvorum's own machinery."""
