# The benchmarks use all CPU time that they can get. A low priority keeps them from disturbing the other pages.
renice -n 5 $$
start_dev_cluster
