# Builds the examples as a user's project would.
cmake_minimum_required(VERSION 4.4)
project(fencelock_examples C CXX)

# No source imports a C++ module.
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
find_package(fencelock 0.1 REQUIRED)
set(CMAKE_C_STANDARD 23)
set(CMAKE_C_EXTENSIONS OFF)
add_compile_options(-Wall -Wextra -Wpedantic -Werror)

foreach(name lock events)
  add_executable(${name} ${name}.c)
  target_link_libraries(${name} PRIVATE fencelock::fencelock)
endforeach()

add_executable(lock_cpp lock.cpp)
target_link_libraries(lock_cpp PRIVATE fencelock::fencelock)
target_compile_features(lock_cpp PRIVATE cxx_std_23)

add_executable(lock_static lock.c)
target_link_libraries(lock_static PRIVATE fencelock::static)
