# frozen_string_literal: true

module Fencelock
  class Transactions
    # Stands among a transaction's records, and calls a block after the `after_commit` callbacks of the earlier ones.
    # The methods are those that Active Record calls on a record.
    # @api private
    class HookMarker
      def initialize(&after_commit)
        @after_commit = after_commit
      end

      def before_committed!(*) = nil

      def committed!(**) = @after_commit.call

      def rolledback!(**) = nil

      def trigger_transactional_callbacks? = false
    end
  end
end
