# frozen_string_literal: true

require "socket"

module Fencelock
  # Lets {Client#every} in a Sidekiq job wait for an interrupted run of that same job.
  #
  # A worker that stops returns its jobs to the queue before it interrupts them. So the next worker can find the lock
  # taken by a run that will never finish, and a skip would drop the work. The holder's label tells which job it is.
  # @api private
  module JobRerun
    # How many bytes of a holder's label may be the host's name or the program's own label. The process id and the job's
    # id follow, and a label has at most 128 bytes.
    TEXT_BYTES = 48

    class << self
      # Yields the lock's options to a block that tries to run the job, and returns whether it ran. If it did not, and
      # another run of the current Sidekiq job may have had the lock, it yields again once that run has ended.
      def run(client, name, options)
        jid = ::Sidekiq::Context.current[:jid] if defined?(::Sidekiq::Context)
        return yield options unless jid

        mark = " jid=#{jid.to_s.byteslice(0, 40)}"
        label = "#{text(options[:label])} pid=#{Process.pid}#{mark}"
        options = options.merge(label:)
        yield(options) || (await_free(client, Fencelock.utf8(name), mark, label) && yield(options))
      end

      private

      def text(given) = (given || Socket.gethostname).to_s.byteslice(0, TEXT_BYTES).scrub("")

      # Waits while another process holds the lock for the same Sidekiq job, so that its label ends with `mark`. Returns
      # whether the lock is free.
      def await_free(client, name, mark, own_label)
        holder = client.inspect_lock(name).holders.first
        while holder&.label&.end_with?(mark) && holder.label != own_label
          holder = client.await_change(name, holder.id).holders.first
        end
        holder.nil?
      end
    end
  end
  private_constant :JobRerun
end
