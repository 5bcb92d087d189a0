import os
from contextlib import suppress

from serving import serve
from sqlalchemy import NullPool, create_engine, func, select
from sqlalchemy.exc import DBAPIError, InternalError, OperationalError
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

import fencelock


class Base(DeclarativeBase):
    pass


class Invoice(Base):
    __tablename__ = "invoice"
    id: Mapped[int] = mapped_column(primary_key=True)
    total: Mapped[int]


driver = os.environ["DRIVER"]
url = os.environ["DATABASE_URL"].replace("postgres://", f"postgresql+{driver}://")
engine = create_engine(url, poolclass=NullPool)


def request():
    with Session(engine, expire_on_commit=False) as session:
        # The identity map keeps an object only while something refers to it.
        _loaded = session.get_one(Invoice, 17)
        session.commit()  # an earlier read has begun a transaction
        lease = locks.lock("invoice-17").acquire()
        try:
            with session.begin():
                session.expire_all()  # with expire_on_commit=False, the session has old objects
                session.get_one(Invoice, 17).total += 5
                session.execute(select(func.fencelock.check(lease.name, lease.fence)))
        finally:
            with suppress(fencelock.FencelockError):
                lease.release()


def sqlstate(error):
    documented = InternalError if driver == "psycopg2" else OperationalError
    return error.orig.diag.sqlstate if isinstance(error, documented) else repr(error)


with fencelock.connect(url) as locks:
    serve(request, DBAPIError, sqlstate)
