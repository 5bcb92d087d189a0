# frozen_string_literal: true

# Activates the gem's dependencies as its specification allows them, and takes a lock. The argument is the gem's folder.

dependencies = Gem::Specification.load(File.join(ARGV.fetch(0), "fencelock.gemspec")).runtime_dependencies
dependencies.each { |dependency| gem(dependency.name, dependency.requirement) }
$LOAD_PATH.unshift(File.join(ARGV.fetch(0), "lib"))
require "fencelock"

lock = Fencelock.connect("memory:").lock("invoice-17")
first, second = Array.new(2) { lock.synchronize(&:fence) }
abort "[broken promise] the fencing token went from #{first} to #{second}" unless first < second
puts dependencies.map { |dependency| Gem.loaded_specs.fetch(dependency.name).full_name }.join(", ")
