# frozen_string_literal: true

module Fencelock
  class Transactions
    # Frees the locks of transactions that nobody will end, as after `begin_transaction` on a thread that has died.
    # Ruby reports no thread's end, so a thread looks at the open {TransactionLeases} for as long as there are any.
    # @api private
    module Orphans
      # The seconds between two checks for orphaned transactions.
      INTERVAL = 0.5

      @mutex = Mutex.new
      @watched = {}

      class << self
        # Watches and returns the {TransactionLeases} that the block makes. In a handler of Signal.trap, the mutex
        # raises ThreadError before the block runs, so none are left unwatched.
        def watch
          @mutex.synchronize do
            # A forked process lacks the thread, and the parent's transactions are not its own.
            start_thread unless @thread&.alive?
            yield.tap { |leases| @watched[leases] = true }
          end
        end

        def forget(leases) = @mutex.synchronize { @watched.delete(leases) }

        private

        def start_thread
          @watched.clear
          # Allow interrupts. A new thread inherits its creator's interrupt mask, which would keep it from ending when
          # the process exits.
          @thread = Thread.new { Thread.handle_interrupt(Object => :immediate) { serve } }
          @thread.name = "fencelock-transactions"
        rescue ThreadError
          # No thread can start while the process exits, after which its locks expire anyway.
        end

        def serve
          loop do
            sleep INTERVAL
            all = @mutex.synchronize { @watched.empty? ? @thread = nil : @watched.keys } or break
            all.select(&:orphaned?).each(&:finish)
          end
        end
      end
    end
  end
end
