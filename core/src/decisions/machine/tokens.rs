//! The source of owner tokens.

use crate::base::error::Result;
use crate::base::token::Token;

/// A generator of owner tokens.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Tokens {
    /// The operating system's random numbers. The host may have generated the next token in
    /// advance.
    #[cfg(not(target_family = "wasm"))]
    System(Option<Token>),
    /// A host function that returns 128 random bits.
    Random(fn() -> u128),
    /// A counter, for the model checker, which needs equivalent states to compare equal.
    #[cfg(feature = "model")]
    Counted(u64),
}

impl Tokens {
    #[cfg_attr(
        target_family = "wasm",
        expect(clippy::unnecessary_wraps, reason = "the operating system may refuse")
    )]
    pub(super) fn next(&mut self) -> Result<Token> {
        match self {
            #[cfg(not(target_family = "wasm"))]
            Self::System(drawn) => drawn.take().map_or_else(Token::generate, Ok),
            Self::Random(random) => Ok(Token::from_bits(random())),
            #[cfg(feature = "model")]
            Self::Counted(last) => {
                *last += 1;
                Ok(Token::from_number(*last))
            }
        }
    }

    /// Generates a token in advance, so that its system call runs outside the machine's mutex.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn draw() -> Self {
        Self::System(Token::generate().ok())
    }

    #[cfg(feature = "model")]
    fn count(self) -> u64 {
        if let Self::Counted(last) = self { last } else { 0 }
    }
}

#[cfg(feature = "model")]
impl PartialEq for Tokens {
    fn eq(&self, other: &Self) -> bool {
        self.count() == other.count()
    }
}

#[cfg(feature = "model")]
impl Eq for Tokens {}

#[cfg(feature = "model")]
impl std::hash::Hash for Tokens {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.count().hash(state);
    }
}
