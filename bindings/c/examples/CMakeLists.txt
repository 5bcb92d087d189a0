# Builds the examples as a user's project would.
cmake_minimum_required(VERSION 3.16)
project(fencelock_examples C CXX)

find_package(fencelock 0.1 REQUIRED)
add_compile_options(-Wall -Wextra -Wpedantic -Werror)

foreach(name lock events)
  add_executable(${name} ${name}.c)
  target_link_libraries(${name} PRIVATE fencelock::fencelock)
  set_target_properties(${name} PROPERTIES C_STANDARD 11 C_EXTENSIONS OFF)
endforeach()

add_executable(lock_cpp lock.cpp)
target_link_libraries(lock_cpp PRIVATE fencelock::fencelock)
target_compile_features(lock_cpp PRIVATE cxx_std_17)

add_executable(lock_static lock.c)
target_link_libraries(lock_static PRIVATE fencelock::static)
