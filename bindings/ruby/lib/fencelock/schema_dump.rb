# frozen_string_literal: true

module Fencelock
  # Keeps the schema `fencelock` out of db/schema.rb. Rails 7.1 and later would dump `create_schema "fencelock"`, which
  # makes `db:schema:load` fail on a database that has had a lock. The first lock creates a missing schema.
  # @api private
  module SchemaDump
    # Sets a flag while a dump runs, so that the program's own calls of `schema_names` still list every schema.
    module Dumper
      def dump(...)
        Thread.current[:fencelock_dumping] = true
        SchemaDump.watch_postgres
        super
      ensure
        Thread.current[:fencelock_dumping] = nil
      end
    end

    # Hides the schema from `schema_names` during a dump. Each version of Rails's dumper gets its schemas from there.
    module Adapter
      def schema_names = Thread.current[:fencelock_dumping] ? super - ["fencelock"] : super
    end

    # Prepends {Adapter} to PostgreSQL's adapter, if that is loaded. Rails loads it only for a program that uses it.
    def self.watch_postgres
      adapters = ::ActiveRecord::ConnectionAdapters
      adapters::PostgreSQLAdapter.prepend(Adapter) if adapters.const_defined?(:PostgreSQLAdapter, false)
    end

    ActiveSupport.on_load(:active_record) { ::ActiveRecord::SchemaDumper.singleton_class.prepend(Dumper) }
  end
  private_constant :SchemaDump
end
