//! Sells from a stock in Redis, and never more than there is.

use std::error::Error;

use fencelock::blocking::Client;
use redis::Commands;

/// The stock of a shop.
pub struct Stock {
    redis: redis::Client,
    locks: Client,
}

impl Stock {
    /// Uses this Redis for the stock and for its locks.
    pub fn new(redis: redis::Client) -> Result<Self, Box<dyn Error>> {
        let locks = Client::connect_env()?;
        Ok(Self { redis, locks })
    }

    /// Sells one piece; false if none is left.
    pub fn sell(&self, article: &str) -> Result<bool, Box<dyn Error>> {
        let mut connection = self.redis.get_connection()?;
        let lease = self.locks.lock(format!("selling:{article}")).acquire()?;
        let left: u32 = connection.get(article)?;
        if left > 0 {
            connection.set::<_, _, ()>(article, left - 1)?;
        }
        lease.release()?;
        Ok(left > 0)
    }
}

#[test]
fn five_of_twenty_buyers_get_a_piece() -> Result<(), Box<dyn Error>> {
    let redis = redis::Client::open(std::env::var("REDIS_URL")?)?;
    redis.get_connection()?.set::<_, _, ()>("kettle", 5)?;
    let stock = Stock::new(redis.clone())?;
    let sold = std::thread::scope(|threads| {
        let buy = |_| threads.spawn(|| stock.sell("kettle").expect("a sale"));
        let buyers: Vec<_> = (0..20).map(buy).collect();
        buyers.into_iter().map(|buyer| u32::from(buyer.join().expect("a buyer"))).sum::<u32>()
    });
    assert_eq!(sold, 5);
    let fences: Vec<String> = redis.get_connection()?.keys("*selling:kettle*")?;
    assert_eq!(fences.len(), 1, "the lock was in this database");
    Ok(())
}
