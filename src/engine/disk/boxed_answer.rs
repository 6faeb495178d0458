//! A type-erased answer from another thread.
//!
//! A channel is compiled again for each type that it carries, and calls on slots and AZs return dozens of types. With
//! one type for all of them, the library is about a tenth smaller and builds faster.

use std::any::Any;

pub(crate) struct BoxedAnswer(Box<dyn Any + Send>);

impl BoxedAnswer {
    pub fn new<T: Send + 'static>(answer: T) -> BoxedAnswer {
        BoxedAnswer(Box::new(answer))
    }

    /// `T` must be the type that [`new`](BoxedAnswer::new) was given.
    pub fn into_inner<T: 'static>(self) -> T {
        let Ok(answer) = self.0.downcast() else { unreachable!("one function boxes and unboxes an answer") };
        *answer
    }
}
