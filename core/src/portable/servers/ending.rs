//! Connections that end because their server is another one, or the client closes.

use super::Servers;
use crate::base::clock::Moment;
use crate::base::error::Error;

impl Servers {
    /// Ends every connection to it, because another server has taken over.
    pub(in crate::portable) fn note_replaced(&mut self, number: u32, why: &Error, now: Moment) {
        self.note_take_over(number, now);
        self.close_retired_of(number);
        if let Some(server) = self.all.get_mut(&number) {
            // Its end says nothing of the next one.
            server.opening = None;
        }
        let of = self.connections.iter().filter(|(_, connection)| connection.server == number);
        for connection in of.map(|(&connection, _)| connection).collect::<Vec<_>>() {
            self.close_connection(connection, why.clone(), now);
        }
    }

    /// Closes every connection.
    pub(in crate::portable) fn close(&mut self, now: Moment) {
        let numbers: Vec<u32> = self.connections.keys().copied().collect();
        for server in self.all.values_mut() {
            server.opening = None;
        }
        self.replicating.begin_no_more();
        self.close_retired(|_| true);
        for number in numbers {
            self.close_connection(number, Error::closed(), now);
        }
    }
}
