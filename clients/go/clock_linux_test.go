package palisade

import (
	"fmt"
	"math"
	"testing"
)

func TestLeasesCountOnTheBootClock(t *testing.T) {
	var uptime float64
	_, err := fmt.Sscan(readFile(t, "/proc/uptime"), &uptime)
	must(t, err)
	// A container can show another uptime, but none that is near the time since 1970.
	expect(t, "the clock counts from the boot", math.Abs(now().overall.Seconds()-uptime) < 1e9, true)
}
