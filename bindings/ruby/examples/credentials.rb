require "fencelock"

client = Fencelock.connect(credentials: -> { ["app", File.read("token").chomp] })
client.lock("invoice-17").synchronize { |lease| puts "writing with fencing token #{lease.fence}" }
