#!/usr/bin/env bash
# Writes image.tar to the current directory: localhost/kafka:4.3.1, with Apache Kafka, this machine's Java, and the
# user and the script names of Strimzi's image. It does not serve the broker's state.
set -euo pipefail

mkdir -p root/{bin,tmp,opt/kafka/libs}
mvn -q -B -f "$(dirname "$0")/pom.xml" dependency:copy-dependencies -DoutputDirectory="$PWD/root/opt/kafka/libs"
java_home=$(dirname "$(dirname "$(realpath "$(command -v java)")")")
(cd "$java_home" && find -L bin/java conf lib -type f ! -name src.zip | tar --dereference -cf - -T -) |
    tar -xf - --one-top-level=root/java
ldd "$java_home"/lib/{libjli,libzip,server/libjvm}.so | grep -oE '[[:space:]]/(usr/)?lib[^ ]*' | grep -v /jvm/ |
    xargs -I{} cp --dereference --parents {} root
cp /bin/busybox root/bin
for applet in sh cat grep netstat; do ln -s busybox "root/bin/$applet"; done

cat > root/opt/kafka/kafka_run.sh <<'END'
#!/bin/sh -e
cd /opt/kafka/custom-config
set -- /java/bin/java -Xmx384m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dsun.net.inetaddr.ttl=1 \
    -Dlog4j2.configurationFile=log4j2.properties -cp '/opt/kafka/libs/*'
"$@" kafka.tools.StorageTool format --ignore-formatted --config server.config \
    --cluster-id "$(cat cluster.id)" --release-version "$(cat metadata.version)"
exec "$@" kafka.Kafka server.config
END
cat > root/opt/kafka/kafka_readiness.sh <<'END'
#!/bin/sh
port=9090
! grep -q '^process.roles=broker' /opt/kafka/custom-config/server.config || port=9091
netstat -ltn | grep -q ":$port "
END
printf '#!/bin/sh\ngrep -qs java /proc/[0-9]*/comm\n' > root/opt/kafka/kafka_liveness.sh
chmod -R a+rX root
chmod +x root/opt/kafka/*.sh

tar -C root -cf layer.tar .
printf '{"architecture":"%s","os":"linux","config":{"User":"1001"},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
    "$(dpkg --print-architecture)" "$(sha256sum < layer.tar | cut -c1-64)" > config.json
echo '[{"Config":"config.json","RepoTags":["localhost/kafka:4.3.1"],"Layers":["layer.tar"]}]' > manifest.json
tar -cf image.tar --remove-files manifest.json config.json layer.tar
rm -r root
