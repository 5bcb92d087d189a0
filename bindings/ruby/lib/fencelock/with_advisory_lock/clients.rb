# frozen_string_literal: true

module Fencelock
  module AdvisoryLocks
    # Caches one fencelock client for each database of the models. A program may connect to its tenant's database for
    # each request, and can close only Active Record's connections. So an idle client is closed once Active Record has
    # closed its pool, unless it is among the most recently used.
    # @api private
    module Clients
      # How many idle clients stay connected although Active Record has left their databases.
      MAX_IDLE = 8

      # A client, the pool of its last call, and the number of its running calls.
      Entry = Struct.new(:client, :pool, :calls) do
        # Whether the client may be closed. It must also have no lease, as a lock with `transaction: true` outlasts its
        # call.
        def idle?
          calls.zero? && (pool.discarded? || !pool.connected?) &&
            !Fencelock.call_uniffi { FencelockCalls.has_leases(client.handle) }
        end
      end

      @mutex = Mutex.new
      # The entries by URL, the least recently used first.
      @entries = {}

      class << self
        # Yields the client of a URL, which stays open during the block. `pool` is Active Record's for that database.
        def use(url, pool)
          entry = nil
          Thread.handle_interrupt(UNINTERRUPTED) do
            entry, unwanted = @mutex.synchronize { enter(url, pool) }
            unwanted.each { |idle| idle.client.close }
          end
          yield entry.client
        ensure
          Thread.handle_interrupt(UNINTERRUPTED) { @mutex.synchronize { entry.calls -= 1 } } if entry
        end

        private

        # Counts a call on the URL's entry, which it adds if needed. Returns that entry, and the idle entries that it
        # has evicted, whose clients the caller must close.
        def enter(url, pool)
          known = @entries.delete(url)
          unwanted = known ? [] : remove_idle
          entry = @entries[url] = known || Entry.new(Fencelock.connect(url, lazy: true), pool, 0)
          entry.pool = pool
          entry.calls += 1
          [entry, unwanted]
        end

        def remove_idle
          urls = @entries.filter_map { |url, entry| url if entry.idle? }
          urls[0...-MAX_IDLE].map { |url| @entries.delete(url) }
        end
      end
    end
    private_constant :Clients
  end
end
