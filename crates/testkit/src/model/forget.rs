//! Keeps the reference small enough for long logs.

use super::reference::Reference;

impl Reference {
    /// Removes the requests that no later command depends on. Afterwards, `expected_result` no longer knows their holds.
    pub fn forget_finished_requests(&mut self) {
        let requests = self.requests.iter();
        // A lost shared hold decides the lock-delay when the last hold of its tenure ends.
        let is_needed: Vec<bool> = requests
            .map(|request| {
                self.is_remembered(request.id)
                    || request.holds.iter().any(|hold| {
                        self.tenure(&hold.lock, hold.slot).is_some_and(|(_, token)| token == hold.token)
                    })
            })
            .collect();
        let mut is_needed = is_needed.into_iter();
        self.requests.retain(|_| is_needed.next().unwrap_or(true));
    }
}
