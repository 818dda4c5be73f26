//! The reactor's tests are one program, because each program compiles the reactor's generic code anew.

#[path = "../support/mod.rs"]
mod support;

mod classes;
mod connect;
mod datagrams;
mod disk_blocks;
mod disk_names;
mod durability;
mod echo;
mod frame_limits;
mod hand_over;
mod mail;
mod outside;
mod pause;
mod send_file;
mod shares;
mod shutdown;
mod signals;
mod slices;
mod timer;
