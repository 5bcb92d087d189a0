class Order < ApplicationRecord
  # Takes one of each item from the stock. The locks last until the order is committed.
  def self.check_out!(item_ids)
    transaction do
      Fencelock.client.lock_all(item_ids.uniq.map { |id| "item-#{id}" }).with_locks do
        item_ids.each { |id| Item.find(id).then { |item| item.update!(stock: item.stock - 1) } } # read under the lock
      end
      create!(item_ids:)
    end
  end
end
