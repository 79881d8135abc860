//! Copy on write for the reference-counted parts of a keyspace.

use triomphe::Arc;

/// Returns a mutable reference, copying a shared value first. The rare copy is out of line to save stack.
#[inline(always)]
pub(crate) fn own<T: Clone>(counted: &mut Arc<T>) -> &mut T {
    #[cold]
    #[inline(never)]
    fn copy<T: Clone>(counted: &mut Arc<T>) {
        Arc::make_mut(counted);
    }
    if !counted.is_unique() {
        copy(counted);
    }
    Arc::get_mut(counted).expect("nobody else holds a copy")
}
