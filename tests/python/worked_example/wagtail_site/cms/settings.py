"""A Wagtail site with the guide's first settings. Its second release moves a task, and adds a task and a schedule."""

import os

RELEASE = int(os.environ["RELEASE"])
SECRET_KEY = "only for tests"
ALLOWED_HOSTS = ["testserver"]
ROOT_URLCONF = "cms.urls"
STATIC_URL = "/static/"
WAGTAILADMIN_BASE_URL = "http://testserver"
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "ATOMIC_REQUESTS": True}}
INSTALLED_APPS = [
    *(f"wagtail{name}" for name in [".users", ".documents", ".images", ".search", ".admin", ""]),
    *(f"django.contrib.{name}" for name in ["auth", "contenttypes", "postgres", "staticfiles"]),
    *["taggit", "millrace.django", "millrace.django.results", "cms"],
]
TASKS = {
    "default": {
        "BACKEND": "millrace.django.backend.MillraceBackend",
        "OPTIONS": {
            "URL": os.environ["MILLRACE_URL"],
            "PREFIX": "cms.",
            "RESULTS": True,
            "RETRY_DELAY": 1,
            "SCHEDULES": {f"since {number}": {"task": "cms.tasks.tick", "args": [number], "every": 2} for number in range(1, RELEASE + 1)},
        },
    }
}
