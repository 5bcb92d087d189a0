# frozen_string_literal: true

require_relative "servers"
# Active Record is required last, and without Rails: fencelock has to notice it all the same.
require "fencelock"
require "active_record"

ActiveRecord::Base.establish_connection(url: Servers.url("postgres"), pool: 20)
ActiveRecord::Base.connection_pool.with_connection do |connection|
  connection.create_table(:rows) { |table| table.string(:test) && table.integer(:value, default: 0) }
end
Fencelock.logger = nil

class Row < ActiveRecord::Base; end

# What the tests with real transactions share.
module Databases
  include Servers

  def redis_url = "#{Servers.url}?recovery_pause=0"

  # Starts a thread that has a connection, and so a transaction, of its own.
  def start_thread(&block)
    Thread.new do
      Thread.current.report_on_exception = false
      Row.connection_pool.with_connection { block.call }
    end
  end

  def elsewhere(&) = start_thread(&).value

  # A record that runs a block after the commit. Before Rails 7.2, a transaction has callbacks only for records.
  class AfterCommit
    def initialize(&block)
      @block = block
    end

    def before_committed!(*) = nil
    def committed!(**) = @block.call
    def rolledback!(**) = nil
    def trigger_transactional_callbacks? = true
  end

  def after_commit(&)
    hook = AfterCommit.new(&)
    Row.connection_pool.with_connection { |connection| connection.add_transaction_record(hook) }
  end
end
