"""Run the same random programs against etcd 3.7 and Kvorum, and compare every response field by field."""
