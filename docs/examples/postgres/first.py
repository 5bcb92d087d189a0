import psycopg
from serving import serve


def request():
    # EXAMPLE


serve(request, psycopg.Error, lambda error: error.diag.sqlstate)
