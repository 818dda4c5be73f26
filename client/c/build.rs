//! Names the library as it is installed.

fn main() {
    println!("cargo::rustc-link-arg-cdylib=-Wl,-soname,libhighwater.so.0");
    // A thread that resolves a host name may outlive its client, and must not lose its code.
    println!("cargo::rustc-link-arg-cdylib=-Wl,-z,nodelete");
}
