require "active_support"
require "fencelock"

ActiveSupport::Notifications.subscribe("acquire.fencelock") do |event|
  puts "#{event.payload[:lock]}: #{event.payload[:outcome]} after #{event.duration.round} ms"
end
Fencelock::Measurements.subscribe do |taken| # every second
  taken.each { |series| puts "#{series.instrument.name} #{series.attributes} #{series.values}" }
end

Fencelock.connect.lock("invoice-17", group: "invoices").synchronize do |lease|
  puts "writing with fencing token #{lease.fence}, after #{lease.waited} s in the queue"
end
