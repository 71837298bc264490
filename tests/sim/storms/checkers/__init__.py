"""The checkers of Kvorum's own machinery, and the model of users and alarms."""
