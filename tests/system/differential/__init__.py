"""Run the same random programs against etcd 3.5.1 and Kvorum, and compare every response field by field."""
