"""A Django project around the views of the manual. Each request also makes a query."""

import views
from coordination import config, etcd
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse
from django.urls import path


def greet(request):
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")
    return views.greet(request)


def hold(request):
    return HttpResponse(str(etcd.lock("locks/kept", ttl=3).acquire()))


urlpatterns = [
    path("greet", greet),
    path("hold", hold),
    path("ready", views.ready),
    path("cached", lambda request: HttpResponse(f"{config['greeting']} {config.stale}")),
]
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
application = get_wsgi_application()
