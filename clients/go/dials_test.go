package palisade

import (
	"context"
	"testing"
)

func TestQueuedDialGivesUpWhenItsCallEnds(t *testing.T) {
	queue := countDial("busy:1", dialsMax)
	defer countDial("busy:1", -dialsMax)
	for turn := 0; turn < dialsMax; turn++ {
		queue.turns <- struct{}{}
	}
	ended := make(chan struct{})
	close(ended)
	if _, err := awaitDialTurn(context.WithValue(context.Background(), callEnded{}, ended), "busy:1"); err == nil {
		t.Fatal("a dial got a turn above the limit")
	}
}

func TestHangingDialsDoNotBlockTheirEndpoint(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	for dial := 0; dial <= dialsMax; dial++ {
		end, err := awaitDialTurn(ctx, "frozen:1")
		if err != nil {
			t.Fatal(err)
		}
		defer end()
	}
}
