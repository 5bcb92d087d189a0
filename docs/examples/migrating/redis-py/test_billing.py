import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

from billing import charge, may_remind, r


class Billing(unittest.TestCase):
    def test_an_invoice_is_charged_once(self) -> None:
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(charge, [17] * 16))
        self.assertEqual(r.get("charges:17"), b"1")

    def test_a_reminder_is_remembered_after_its_process(self) -> None:
        remind = "import billing; assert billing.may_remind(17)"
        subprocess.run([sys.executable, "-c", remind], check=True)
        self.assertFalse(may_remind(17))
