import time
from datetime import timedelta

from django.conf import settings
from django.http import HttpRequest, HttpResponse
from django.urls import include, path
from django.utils import timezone
from wagtail.models import Page

from . import tasks
from .events import note


def publish(request: HttpRequest, title: str) -> HttpResponse:
    page = Page.objects.select_for_update().get(depth=2).add_child(instance=Page(title="draft", slug=title))
    page.title = title
    page.save_revision().publish()

    note(f"published {settings.RELEASE}", title)
    tasks.notify.using(run_after=timezone.now() + timedelta(seconds=3)).enqueue(title)
    if settings.RELEASE == 2:
        tasks.charge.enqueue(title)
    # The rest of a request, during which a worker would find no page.
    time.sleep(0.2)
    return HttpResponse()


urlpatterns = [path("publish/<title>", publish), path("admin/", include("wagtail.admin.urls")), path("", include("wagtail.urls"))]
