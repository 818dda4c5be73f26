cmake_minimum_required(VERSION 4.4)
project(highwater-examples C CXX)

find_package(highwater REQUIRED)

add_executable(produce produce.c)
target_compile_features(produce PRIVATE c_std_23)
target_link_libraries(produce highwater::highwater)

add_executable(consume consume.cpp)
target_compile_features(consume PRIVATE cxx_std_23)
target_link_libraries(consume highwater::highwater)
