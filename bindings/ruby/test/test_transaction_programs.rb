# frozen_string_literal: true

require_relative "databases"

# Interprets conformance/transactions/programs.txt, whose README describes the statements.
class TestTransactionPrograms < Minitest::Test
  include Databases
  include Watchdog

  Statement = Struct.new(:name, :words, :body)
  Raised = Class.new(StandardError)
  ERRORS = {
    "raised" => Raised, "would_deadlock" => Fencelock::WouldDeadlockError, "not_held" => Fencelock::NotHeldError,
    "unsupported" => Fencelock::UnsupportedError, "lost" => Fencelock::LockLostError,
    "acquire_timeout" => Fencelock::AcquireTimeoutError
  }.freeze

  # Takes lines from the array, up to the end of the present body.
  def self.parse(lines)
    body = []
    while (words = lines.shift&.split) && words != ["}"]
      next if words.empty? || words.first.start_with?("#")

      has_body = words.last == "{" && words.pop
      body << Statement.new(words.first, words.drop(1), (parse(lines) if has_body))
    end
    body
  end

  parse(File.readlines(File.expand_path("../../../conformance/transactions/programs.txt", __dir__))).each do |program|
    title, slow = program.words
    define_method("test_#{title}_on_redis") { run_program(program, redis_url) }
    define_method("test_#{title}_on_postgres") { run_program(program, Servers.url("postgres")) } unless slow
  end

  def run_program(program, url)
    @url = url
    @id = SecureRandom.hex(6)
    @leases = Hash.new { |all, name| all[name] = [] }
    @runs = Hash.new(0)
    @hooks = 0
    @counter = Row.create!.id
    @other = Fencelock.connect(url)
    do_own_client(nil, body: program.body)
  ensure
    @other&.close
  end

  private

  def perform(body, client)
    body.each { |statement| send("do_#{statement.name}", client, *statement.words, **{body: statement.body}.compact) }
  end

  def full(name) = "#{@id}-#{name}"

  def note(lease, name) = @leases[name] << lease

  def option(word)
    key, value = word.split("=")
    return [key.to_sym, value != "false"] if [nil, "false"].include?(value)

    [key.to_sym, key == "slots" ? Integer(value) : Integer(value) / 1000.0]
  end

  def free?(name) = @other.inspect_lock(full(name)).holders.empty?

  def do_transaction(client, body:) = Row.transaction { perform(body, client) }

  def do_savepoint(client, body:) = Row.transaction(requires_new: true) { perform(body, client) }

  def do_after_commit(client, body:) = after_commit { perform(body, client).then { @hooks += 1 } }

  def do_write(_) = Row.create!(test: @id)

  def do_increment(_) = Row.find(@counter).then { |row| row.update!(value: row.value + 1) }

  def do_lock(client, name, *words, body:)
    options = words.to_h { |word| option(word) }
    client.lock(full(name), **options.except(:timeout)).synchronize(**options.slice(:timeout)) do |lease|
      note(lease, name)
      perform(body, client)
    end
  end
  alias do_decorated do_lock

  def do_acquire(client, name) = note(client.lock(full(name)).acquire, name)

  def do_release(_, name) = @leases[name].last.release

  def do_detach(_, name) = @leases[name].last.detach

  def do_lock_all(client, *names, body:)
    client.lock_all(names.map { |name| full(name) }).with_locks do |leases|
      assert_equal names.map { |name| full(name) }, leases.map(&:name)
      leases.zip(names) { |lease, name| note(lease, name) }
      perform(body, client)
    end
  end

  def do_once(client, name, body:) = client.once(full(name), "tick") { run_job(client, name, body) }

  def do_every(client, name, body:) = client.every(full(name), 3600) { run_job(client, name, body) }

  def run_job(client, name, body)
    @runs[name] += 1
    perform(body, client)
  end

  def do_own_client(_, body:)
    client = Fencelock.connect(@url)
    perform(body, client)
  ensure
    client&.close
  end

  def do_threads(client, count, body:)
    Array.new(Integer(count)) { start_thread { perform(body, client) } }.each(&:join)
  end

  def do_raise(_) = raise(Raised)

  def do_force_release(_, name) = assert(@other.force_release(full(name)))

  def do_await_free(_, name) = eventually { free?(name) }

  def do_fails(client, kind, *words, body:)
    error = assert_raises(ERRORS.fetch(kind)) { perform(body, client) }
    words.each { |word| assert_includes error.message, word.sub(/\A@(.+)/) { full(Regexp.last_match(1)) } }
  end

  def do_taken(_, *names) = names.each { |name| refute free?(name), "#{name} is free" }

  def do_free(_, *names) = names.each { |name| assert free?(name), "#{name} is taken" }

  def do_rows(_, count) = assert_equal(Integer(count), elsewhere { Row.where(test: @id).count })

  def do_counter(_, value) = assert_equal(Integer(value), elsewhere { Row.find(@counter).value })

  def do_fences(_, name, count) = assert_equal(Integer(count), @leases[name].map(&:fence).uniq.size)

  def do_runs(_, name, count) = assert_equal(Integer(count), @runs[name])

  def do_hooks(_, count) = assert_equal(Integer(count), @hooks)
end
