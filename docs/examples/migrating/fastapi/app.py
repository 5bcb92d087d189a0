"""Pays an invoice, one request at a time."""

import locks
from fastapi import Depends, FastAPI

app = FastAPI()


@app.post("/invoices/{number}/pay", dependencies=[Depends(locks.invoice_lock)])
def pay(number: int) -> dict[str, bool]:
    other = locks.r.lock(f"invoice-{number}")
    return {"alone": not other.acquire(blocking=False)}
