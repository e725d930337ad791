package palisade

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

const twoGrants = `{"granted":[{"number":1,"index":20,"token":1798526400000020,"slot":0,"sequencer":"eyJ-_.an0.Zz9"},` +
	`{"number":2,"index":21,"token":999999999999999999,"slot":3,"sequencer":""}],"queued":[{"number":3,"index":22}],"safe_ms":8900}`

func checkReadsLikeJSON(t *testing.T, text string) {
	t.Helper()
	var got, want response
	gotError, wantError := unmarshalResponse([]byte(text), &got), json.Unmarshal([]byte(text), &want)
	if (gotError == nil) != (wantError == nil) || wantError == nil && !reflect.DeepEqual(got, want) {
		t.Fatalf("%q\ngot  %+v, %v\nwant %+v, %v", text, got, gotError, want, wantError)
	}
}

func TestGrantsInTheUsualFormAreCutOff(t *testing.T) {
	grants, rest, ok := cutGrants([]byte(twoGrants))
	if !ok || len(grants) != 2 || !strings.HasPrefix(string(rest), `],"queued"`) {
		t.Fatalf("got %+v, %q, %v", grants, rest, ok)
	}
	checkReadsLikeJSON(t, twoGrants)
}

const usualEnd = `],"queued":[],"failed":[],"safe_ms":8900,"renew_ms":3333,"addresses":{"leader":"a:1",` +
	`"members":["a:1","[::1]:2"],"token_base":1798526400000000},"after_release":[1,2]}` + "\n"

func TestUsualEndIsReadDirectly(t *testing.T) {
	if _, ok := readUsualEnd([]byte(usualEnd)); !ok {
		t.Fatal("the usual end was left to encoding/json")
	}
	checkReadsLikeJSON(t, grantsStart+usualEnd)
}

func TestEachChangedByteIsReadLikeJSON(t *testing.T) {
	checkEachChangedByte(t, twoGrants)
	checkEachChangedByte(t, grantsStart+usualEnd)
}

func checkEachChangedByte(t *testing.T, text string) {
	for at := range text {
		before, after := text[:at], text[at:]
		checkReadsLikeJSON(t, before)
		checkReadsLikeJSON(t, before+after[1:])
		for _, other := range strings.Split("09-.e \n\"\\,:[]{}\x00\x7f\xffü", "") {
			checkReadsLikeJSON(t, before+other+after)
			checkReadsLikeJSON(t, before+other+after[1:])
		}
	}
}
