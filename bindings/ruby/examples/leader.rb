require "fencelock"

election = Fencelock.connect.election("router", label: "10.0.0.7:8080", outlast_outage: true)
lease = election.campaign # waits through an outage of any length

election.watch do |leader| # the present leader, then each change; nil while nobody leads
  break unless leader

  puts "#{leader.label} is writing with fencing token #{leader.fence}"
  lease.release
end
