module shop

go 1.19

require (
	github.com/lib/pq v1.10.7
	palisade.example/palisade v0.1.0
)

replace palisade.example/palisade => ../..
