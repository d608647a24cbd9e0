//! The names of released versions.

/// The released name of [`Timeline`](super::Timeline).
#[deprecated(note = "use `Timeline`")]
pub type ArchiveLine = super::Timeline;

/// The released name of [`TimelineFork`](super::TimelineFork).
#[deprecated(note = "use `TimelineFork`")]
pub type LineFork = super::TimelineFork;

/// The released name of [`TimelineSurvey`](super::TimelineSurvey).
#[deprecated(note = "use `TimelineSurvey`")]
pub type LineSurvey = super::TimelineSurvey;
