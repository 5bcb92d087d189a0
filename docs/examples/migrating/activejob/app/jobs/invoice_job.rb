# frozen_string_literal: true

# Sends an invoice. A second click on "send" does nothing while the first is in the queue.
class InvoiceJob < ActiveJob::Base
  unique :until_executed

  cattr_reader :sent, default: []

  def lock_key_arguments = arguments.first(1)

  def perform(invoice, _requested_by) = sent << invoice
end
