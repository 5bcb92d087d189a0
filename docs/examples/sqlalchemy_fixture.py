"""A fixture that rolls each test back, in which a session's commit still frees its locks."""

from collections.abc import Iterator

import fencelock
import pytest
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session


@pytest.fixture
def session() -> Iterator[Session]:
    engine = create_engine("sqlite://")
    with engine.connect().execution_options(fencelock_test_transaction=True) as connection:
        connection.begin()  # the end of the `with` rolls it back
        connection.execute(text("CREATE TABLE payment (invoice integer)"))
        with Session(connection, join_transaction_mode="create_savepoint") as session:
            yield session
    engine.dispose()


def test_the_commit_frees_the_lock(session: Session, fencelock_client: fencelock.Client) -> None:
    with fencelock_client.lock("invoice-17"):
        session.execute(text("INSERT INTO payment VALUES (17)"))
    assert fencelock_client.inspect("invoice-17").holders
    session.commit()
    assert not fencelock_client.inspect("invoice-17").holders
