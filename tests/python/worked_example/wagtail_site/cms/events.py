from django.db import connection


def note(kind: str, name: str) -> None:
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO events VALUES (%s, %s)", [kind, name])
