# Prepares the test that runs the commands of docs/performance.md. These benchmarks use all CPU time that they can get.
# A low priority keeps them from disturbing the tests of other pages.
renice -n 5 $$
start_dev_cluster
