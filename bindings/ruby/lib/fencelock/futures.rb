# frozen_string_literal: true

# By default, uniffi calls back into Ruby when a future can make progress. That needs FFI's callback thread, which a
# forked process lacks. This patch makes the library write directly to the pipe that Ruby waits on.
module FencelockCalls
  pipes = Object.new
  def pipes.insert(pipe) = pipe.fileno
  def pipes.remove(_pipe) = nil

  library = FFI::DynamicLibrary.open(Fencelock::LIBRARY, FFI::DynamicLibrary::RTLD_LAZY)
  wake = FFI::Function.new(:void, %i[uint64 int8], library.find_function("fencelock_wake_by_pipe"))
  {UNIFFI_ASYNC_HANDLE_MAP: pipes, UNIFFI_CONTINUATION_CALLBACK: wake}.each do |name, ours|
    remove_const(name)
    const_set(name, ours)
  end
end
