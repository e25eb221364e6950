"""An application of django-cacheops. test_applications.py describes its input and output."""

from __future__ import annotations

import sys

import django
from django.conf import settings
from django.db import connection, models
from redis import Redis

URL = f"redis://{sys.argv[1]}/1?socket_timeout=60"
PAGES = 8000
#: Adds what as many earlier queries would have cached. From now on, one of their results expires every 5 ms.
CACHE_PAGES = """
for page = 1, ARGV[1] do
    redis.call('SET', 'q:' .. page, 'old', 'PX', 5 * page)
    redis.call('SADD', KEYS[1], 'q:' .. page)
end
"""

settings.configure(
    INSTALLED_APPS=["cacheops", "__main__"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    CACHEOPS={"*.*": {"ops": "all", "timeout": 3600}},
    CACHEOPS_REDIS=URL,
)
django.setup()


class Product(models.Model):
    price = models.IntegerField()

    class Meta:
        app_label = "__main__"
        db_table = "products"


def prices() -> list[int]:
    return [product.price for product in Product.objects.all()]


def save() -> None:
    """save() runs a script that deletes all cached results of the table, while these keep expiring."""
    with connection.schema_editor() as editor:
        editor.create_model(Product)
    product = Product.objects.create(price=1)
    assert prices() == [1]
    Product.objects.update(price=2)
    assert prices() == [1], "update() bypasses the cache, so this result must be the cached one"

    redis = Redis.from_url(URL)
    [results] = redis.keys("conj:products:")
    redis.eval(CACHE_PAGES, 1, results, PAGES)
    product.price = 3
    product.save()
    assert prices() == [3]
    assert not redis.exists(f"q:{PAGES}")


if __name__ == "__main__":
    for line in sys.stdin:
        {"save": save}[line.strip()]()
        print("ok")
