"""The thread of a blocking client, and how all clients work with forks, gevent and uWSGI."""
