//! Replaces the standard printing macros in all of `ctl` by ones that escape control characters.
//!
//! Nearly every line of `ctl` has text from a key, a file or another server. With these macros a new line is
//! safe without further thought.

macro_rules! print {
    ($($argument:tt)+) => {
        std::print!("{}", kvorum_client::printable(format_args!($($argument)+)))
    };
}

macro_rules! println {
    ($($argument:tt)+) => {
        std::println!("{}", kvorum_client::printable(format_args!($($argument)+)))
    };
}

macro_rules! eprintln {
    ($($argument:tt)+) => {
        std::eprintln!("{}", kvorum_client::printable(format_args!($($argument)+)))
    };
}
