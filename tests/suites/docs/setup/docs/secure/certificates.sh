# Issues the certificates that a company's PKI would provide, for a cluster of one node at n1.example.org.
MEMBERS=n1=127.0.0.1:7171
palisade key new cluster.key
run_servers_in_background
use_private_folder /var/lib

# Replace /etc by a writable copy in ./system. Only root can read all its files, but the test needs only the public ones.
cp -r /etc system/ 2> /dev/null || true
use_private_folder /etc
echo '127.0.0.1 localhost n1.example.org' > /etc/hosts

new_certificate() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 "$@"
}
new_certificate -subj /CN=authority -keyout ca.key -out ca.crt
for folder in /etc/palisade/tls /etc/palisade/peer-tls; do
    install -D ca.crt $folder/ca.crt
    new_certificate -subj /CN=n1 -CA ca.crt -CAkey ca.key -keyout $folder/tls.key -out $folder/tls.crt \
        -addext basicConstraints=CA:false -addext subjectAltName=DNS:n1.example.org,URI:spiffe://example.org/palisade/n1
done
