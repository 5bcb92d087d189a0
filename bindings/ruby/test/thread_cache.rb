# frozen_string_literal: true

# Before 3.3, Ruby crashes if a native thread that has called FFI ends between the end of the VM and that of the process
# (Ruby's bug 19580). Ruby caches an idle native thread for 3 s, so this gives each one a last task before the exit.
if RUBY_VERSION < "3.3" && File.directory?("/proc/self/task")
  Minitest.after_run do
    gate = Queue.new
    threads = Dir.children("/proc/self/task").map { Thread.new { gate.pop } }
    gate.close
    threads.each(&:join)
  end
end
