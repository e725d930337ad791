// This file keeps sequencers, which are bearer credentials, out of logs. Without these methods, fmt would print private fields.

package palisade

// GoString omits the sequencer from the output of %#v.
func (l *InheritedLock) GoString() string { return l.String() }

// String describes the transport without its sequencer.
func (t *LeaseTransport) String() string { return "palisade.LeaseTransport " + t.process }

// GoString omits the sequencer from the output of %#v.
func (t *LeaseTransport) GoString() string { return t.String() }
