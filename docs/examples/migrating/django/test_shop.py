from django.core.cache import cache
from django.test import SimpleTestCase


class Shop(SimpleTestCase):
    def test_a_second_request_is_turned_away(self) -> None:
        with cache.lock("invoice:17", timeout=60):
            self.assertEqual(self.client.post("/pay/17").status_code, 409)
        self.assertEqual(self.client.post("/pay/17").status_code, 200)
