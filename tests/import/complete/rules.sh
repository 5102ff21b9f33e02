VIP=192.0.2.205
ipvsadm --set 900 120 300
ipvsadm --add-service --tcp-service "$VIP:80" --scheduler rr --persistent 60
ipvsadm --add-server --tcp-service $VIP:80 --real-server 10.0.0.11 --masquerading --weight 2
ipvsadm --add-server --tcp-service $VIP:80 --real-server 10.0.0.12 --ipip
ipvsadm --edit-server --tcp-service $VIP:80 --real-server 10.0.0.12 --gatewaying
