"""Keeps the bulk queries of Django on SQLite from exposing the driver, which they ask for a limit.

Importing this module installs the hook.
"""

# Django comes without types.
# mypy: disable-error-code="import-untyped"

from django.db.backends.sqlite3.base import DatabaseFeatures

from fencelock._frameworks._drivers import call_unexposed

# Before Django 6.0, this is a constant.
if isinstance(_limit := DatabaseFeatures.max_query_params, property):
    DatabaseFeatures.max_query_params = property(
        lambda features: call_unexposed(lambda _: _limit.__get__(features), features.connection)
    )
