# CMake may find this file through /lib, which is a link to /usr/lib.
get_filename_component(_highwater_here "${CMAKE_CURRENT_LIST_DIR}" REALPATH)
get_filename_component(_highwater_prefix "${_highwater_here}/../../.." ABSOLUTE)

if(NOT TARGET highwater::highwater)
  add_library(highwater::highwater SHARED IMPORTED)
  set_target_properties(highwater::highwater PROPERTIES
    IMPORTED_LOCATION "${_highwater_prefix}/lib/libhighwater.so.0"
    IMPORTED_SONAME "libhighwater.so.0"
    INTERFACE_INCLUDE_DIRECTORIES "${_highwater_prefix}/include")
endif()

unset(_highwater_here)
unset(_highwater_prefix)
