"""What a simulated member runs on: time, processes, disks and the network."""
