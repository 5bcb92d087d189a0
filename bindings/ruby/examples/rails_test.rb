require "fencelock/testing"

ActiveSupport::TestCase.teardown { Fencelock::Testing.reset } # in test/test_helper.rb

class OrderTest < ActiveSupport::TestCase
  test "a checkout frees its items" do
    item = Item.create!(stock: 1)
    Order.check_out!([item.id])
    assert Fencelock.client.lock("item-#{item.id}").try_acquire
  end

  test "the cleanup runs once in an hour" do
    CleanupJob.perform_now
    old = Order.create!(created_at: 2.years.ago)
    CleanupJob.perform_now
    assert Order.exists?(old.id)
  end
end
